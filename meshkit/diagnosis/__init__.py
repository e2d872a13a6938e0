"""Find out whether traffic works, and why it fails."""
