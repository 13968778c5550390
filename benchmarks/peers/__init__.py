"""`python -m benchmarks peers`: compares three nodes with three members of etcd, and with Redlock on three servers.

install.sh  installs the peers of all benchmarks
etcd_load/  the load generator for etcd
comparison  the rows, and their table
"""
