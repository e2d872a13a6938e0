"""Define the values that features share: federations, exposures, and the changes and deletions of plans."""
