#> hook-multipart.yml:6:22: error[E022]: hooks.pre_docker[0]: 'hooks/multipart.txt' is a file for cloud-init, but a hook must be a script; save each script in it as a hook of its own; for a cloud-config part, list its packages in `os.packages`, and write its commands as a shell script
version: 2
cluster: prod
provider: local
managers: {count: 3}
hooks: {pre_docker: [hooks/multipart.txt]}
