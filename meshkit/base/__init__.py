"""Provide the values, errors and formats that all features share."""
