"""Entry point for ``python -m meshkit.probes.agent``, with which the daemon starts its child."""

from meshkit.pods.inside.log import log_uncaught_bugs
from meshkit.probes.agent.main import main

log_uncaught_bugs()
raise SystemExit(main())
