"""Hold everything in which the two Consul charts differ.

``interface`` defines the differences, ``official`` and ``light`` implement them, and ``choice`` returns the
implementation for a federation. Other code uses these members, and never asks which chart it has.
"""
