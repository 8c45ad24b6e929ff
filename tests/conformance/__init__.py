"""The cases, interfaces and deployments of tests/test_conformance.py."""
