"""The commands of `swarmd stack`.

manage        ls, ps, services and rm
deploy        deploy and plan
wait          waits for a deployment, and reports its end
history       history, diff and rollback
revision      makes the requests of a deployment one revision
check config  report on files, and print them merged
files         reads stack files, with the .env and env_files beside them
"""
