"""Keep this node's disk from filling up with what the swarm's tasks leave behind. cleanup_loop.py runs these parts.

history     remembers which images the tasks have used
order       decides what may be removed, and what goes first
registry    finds out whether an image can be pulled again
copies      decides which images that `up` has copied are old
cleaner     removes containers and images
contents    measures what fills the disk
"""
