"""Run whole operations, with their locks, guards and confirmations, for the command line and for Python programs.

``fleet`` and ``mesh`` have the public classes. They import the other modules on first use, so that commands start fast.

May import: report, diagnosis, services, mesh, probes, provision, deploy, clusters, lab, base.
"""

from meshkit.base.process import operating_system

operating_system.refuse_windows()
