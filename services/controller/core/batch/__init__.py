"""The reconcilers of Jobs and CronJobs."""
