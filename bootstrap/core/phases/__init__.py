"""The sequences of `up` and of other commands with several phases. Begin with up.py.

up.py, up_with_data.py, plan.py, roll.py and scale.py each list the phases of one command. down.py, eject.py, recover.py and
replace.py each contain a whole sequence. The other modules contain the phases that commands share with `up`.

They ask and print through the `Console` of console.py. A question that only one command needs is passed as an argument.
"""
