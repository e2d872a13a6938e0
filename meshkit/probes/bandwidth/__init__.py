"""Measure the throughput between two clusters, and find what limits it.

bandwidth_settings  checks the options, and compares results with the user's conditions
pod                 is the program that sends and receives
transfers           runs that program in the agents' pods, and reads the counters of the Envoys on the path
bandwidth_report    defines the measured values, and decides what limits a rate
"""
