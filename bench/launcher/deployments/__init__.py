"""What a run deploys. Each kind is a subclass of `deployment.Deployment`, and `kinds` chooses one."""
