"""The parts of bench_release.py."""
