#> image-gcp.yml:6:29: error[E035]: managers.image: 'projects/x/images/y' is not a valid image on gcp; use one of debian-13, debian-12, ubuntu-24.04, ubuntu-22.04, projects/PROJECT/global/images/NAME, or projects/PROJECT/global/images/family/NAME
version: 2
cluster: prod
provider: gcp
gcp: {project: my-project, region: europe-west3}
managers: {count: 3, image: projects/x/images/y}
