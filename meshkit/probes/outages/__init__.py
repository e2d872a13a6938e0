"""Find outages in the results of scheduled probes.

    probes --episode_detection--> Episode (one series) --outage_grouping--> Outage (one fault) --outage_texts--> lines

Agents store episodes and evidence. They group their own for notifications, and commands group those of all clusters.
"""
