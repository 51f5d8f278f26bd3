# A job that runs at 03:00 in Berlin. If the swarm was down then, it runs late.
#
#   swarmd stack deploy -c compose-examples/patterns/nightly-job.yml nightly-job
#   swarmd service run nightly-job_report     # once, now
#   swarmd service logs nightly-job_report

services:
  report:
    image: busybox
    command: date "+report for %F"
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure, max_attempts: 3}
      labels: {swarmd.schedule: "0 3 * * *", swarmd.time-zone: Europe/Berlin, swarmd.catch-up: "yes"}
