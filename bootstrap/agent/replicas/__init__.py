"""Let the replicas of services follow their load. following.py applies load.py and rule.py on the leader."""
