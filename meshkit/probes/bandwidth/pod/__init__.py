"""The program that sends and receives in the agents' pods. It imports only the standard library."""
