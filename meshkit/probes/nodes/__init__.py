"""Plan probes from every node, and find the culprit in their results. The agents contain this package too.

node_plans    chooses each node's peers and its rate of probes
node_results  describes each node, and holds the summaries of one cluster
suspects      finds the few nodes, groups or paths that account for the lost probes
node_faults   finds what these nodes have in common, and turns them into a few faults
node_report   adds figures and expectations for renderers
"""
