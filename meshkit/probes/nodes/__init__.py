"""Plan probes from every node, and find the culprit in their results. The agents contain this package too.

inventory     describes each node, and why it has no agent
planning      chooses each node's peers and its rate of probes
results       holds the summaries of one cluster
suspects      finds the few nodes, groups or paths that account for the lost probes
groups        finds what failing nodes have in common
diagnosis     turns both into a few values of ``fault``
node_report   adds figures and expectations for renderers
"""
