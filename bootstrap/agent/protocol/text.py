"""Text from other programs, which the agent and the command line both pass on to people."""


def printable(text: str) -> str:
    """The text with a space in place of each control character."""
    return text if text.isprintable() else "".join(char if char.isprintable() else " " for char in text)
