"""The jobs of migrations and of `bootstrap run`. The command line starts one, and then polls until it has ended.

start    create a job with the settings of a service; `nodes` chooses its node
watch    its state and its output

stacks/runner.py is shared with the backups. stacks/migrations.py has the records, and stacks/leases.py the expiry.
"""
