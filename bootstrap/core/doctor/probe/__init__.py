"""Checks a node and its connections to the others. It runs there as `python3 -I -c … JSON`.

`read_script` joins these files into one program, so no two of them may define the same name. Like everything that runs on
a node, they use Python 3.9 and only the standard library.
"""
