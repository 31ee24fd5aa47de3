#> tag-aws.yml:15:26: error[E050]: aws.tags['cost, center']: 'cost, center' is not a valid tag name; use letters, digits, spaces and + - = . _ : / @
#> tag-aws.yml:15:52: error[E050]: aws.tags.stage: 'a,b' is not a valid tag value; use letters, digits, spaces and + - = . _ : / @
#> tag-aws.yml:17:8: error[E050]: tags['cost center']: 'cost center' is not a valid tag name; use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; `aws.tags` also allows spaces, slashes and other alphabets
#> tag-aws.yml:17:24: error[E050]: tags['a/b']: 'a/b' is not a valid tag name; use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; `aws.tags` also allows spaces, slashes and other alphabets
#> tag-aws.yml:17:32: error[E050]: tags['..']: '..' is not a valid tag name; use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; `aws.tags` also allows spaces, slashes and other alphabets
#> tag-aws.yml:17:41: error[E050]: tags._index: '_index' is not a valid tag name; use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; `aws.tags` also allows spaces, slashes and other alphabets
#> tag-aws.yml:17:52: error[E050]: tags.Name: the tag 'Name' is reserved; choose another name
#> tag-aws.yml:17:63: error[E050]: tags['AWS:x']: the tag 'AWS:x' is reserved; choose another name
#> tag-aws.yml:19:26: error[E050]: pools.web.tags['größe']: 'größe' is not a valid tag name; use letters, digits and + - = . , _ : @, since AWS allows only these on the cluster's instances; `aws.tags` also allows spaces, slashes and other alphabets
version: 2
cluster: prod
provider: aws
aws:
  region: eu-central-1
  tags: {team: platform, "cost, center": x, stage: "a,b"}
managers: {count: 3}
tags: {cost center: x, a/b: x, "..": z, _index: z, Name: web, "AWS:x": x, "a,b": "a, b"}
pools:
  web: {count: 1, tags: {größe: l}}
