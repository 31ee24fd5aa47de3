#> empty-map.yml:2:1: error[E006]: file: the file is empty; start with `version: 2`, or run `bootstrap init`
{}
