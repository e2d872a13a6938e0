"""Entry point for ``python -m meshkit.probes.pod``, with which the daemon starts its child."""

from meshkit.base.pod.log import log_uncaught_bugs
from meshkit.probes.pod.agent_commands import main

log_uncaught_bugs()
raise SystemExit(main())
