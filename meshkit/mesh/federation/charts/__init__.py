"""Hold everything in which the two Consul charts differ.

``chart_interface`` defines the differences, ``official`` and ``light_chart`` implement them, and ``chart_choice``
returns the implementation for a federation. Other code uses these members, and never asks which chart it has.
"""
