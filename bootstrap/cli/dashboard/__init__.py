"""The page that shows clusters in a browser: its content, its files, its server, and opening it."""
