"""The reports of the nodes to the managers. protocol/machine.py defines them, and report_loop.py runs these parts.

usage, faults, tasks, pulls    measure this machine
sender                         sends its report to each manager
listener, inbox                receive the reports on a manager, check them and keep them
questions                      let a worker ask a manager which services and images are in use
tls                            proves who both sides are
"""
