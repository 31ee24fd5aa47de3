#> image-malformed.yml:6:29: error[E035]: managers.image: 'ami-xyz' is not a valid image on aws; use one of ubuntu-24.04, ubuntu-22.04, debian-12, debian-13, al2023, an image ID, or ssm:/path of a parameter that has one, without a version
version: 2
cluster: prod
provider: aws
aws: {region: eu-central-1}
managers: {count: 3, image: ami-xyz}
