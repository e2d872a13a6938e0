"""Determine the desired state of a federation from the user's input and the existing clusters."""
