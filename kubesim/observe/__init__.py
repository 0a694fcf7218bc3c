"""Read-only observation of a run: metrics, a timeline, the trace of one Deployment, a summary and a report."""
