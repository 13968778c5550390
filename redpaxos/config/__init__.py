"""The configuration of clients, nodes and the command line.

options    reads options and secrets, from the environment and the configuration file
variables  warns of unknown environment variables
"""
