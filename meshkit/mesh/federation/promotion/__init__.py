"""Make another datacenter the primary.

A planned promotion first gives the old primary a root CA that the new one can continue, and waits until the new one
has replicated all data. It then moves meshkit's state, and restarts the new primary's servers, the other secondaries'
and the old primary's, in this order. Last, it replaces the root CA and the management token, which the old primary
knew. A forced promotion skips the steps that need the old primary, and ends with the steps of ``leave``.

The desired state records an unfinished promotion. Each step reads the clusters to find out what is left to do, so that
any machine can continue after an interruption.
"""
