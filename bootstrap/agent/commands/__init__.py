"""The commands that the command line runs on a node. `verbs` lists them."""
