"""Play schedules that are written by hand with the real roles, and draw them as sequence diagrams.

scripted_cluster  plays one schedule: deliveries, crashes and expectations
role_driver       runs the roles of one actor, and keeps its disk
actor_checker     checks that a single actor keeps its promises
"""
