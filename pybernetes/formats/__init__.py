"""Pure readers and writers of external formats, such as YAML, cron schedules and Corefiles."""
