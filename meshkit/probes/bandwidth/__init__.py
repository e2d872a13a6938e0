"""Measure the throughput between two clusters, and find what limits it.

settings      checks the options
pod           is the program that sends and receives
transfers     runs that program in the agents' pods
proxies       reads the counters of the Envoys on the path
results       defines the measured values
limits        decides what limits a rate
expectations  compares results with the user's conditions
"""
