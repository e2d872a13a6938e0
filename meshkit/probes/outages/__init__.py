"""Find outages in the results of scheduled probes.

    probes --tracker, windows--> Episode (one series) --grouping--> Outage (one fault) --texts--> lines

Agents store episodes and evidence. They group their own for notifications, and commands group those of all clusters.
"""
