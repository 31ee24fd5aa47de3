"""The jobs of migrations and of `bootstrap run`. The command line starts one, and then polls until it has ended.

stacks/ has their runner, their records (migrations.py) and their expiry (leases.py).
"""
