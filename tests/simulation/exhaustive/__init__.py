"""Search all schedules of small cases with the real roles.

case            the actors, and the bounds of the search
search          the breadth-first search through all schedules
actors          finds and numbers every state of a single actor
network         the messages that an actor may receive next
verdict         checks the chosen values and whether all actors agree
counterexample  draws a counterexample as a diagram
"""
