"""The version of the package.

Release N has the version 0.N.0, and 0.N.0.dev0 until it is finished. The build reads this file.
"""

__version__ = "0.12.0"
