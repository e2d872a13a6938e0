"""Create HTML pages, each as one file that loads nothing from the network.

All pages share ``markup.py`` and ``style.css``.
"""
