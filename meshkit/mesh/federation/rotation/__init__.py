"""Replace the secrets of a running federation.

Each rotation is a list of steps for ``runner.run``. Its state is stored in the state directory and in the primary's
cluster, so that a later run can continue after an interruption.
"""
