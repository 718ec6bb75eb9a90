import subprocess

from apscheduler.schedulers.blocking import BlockingScheduler

scheduler = BlockingScheduler()
scheduler.add_job(subprocess.check_call, "interval", [["work", "schedule"]], seconds=1, misfire_grace_time=None)
scheduler.start()
