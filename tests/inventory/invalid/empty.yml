#> empty.yml:1:1: error[E006]: file: the file is empty; start with `version: 2`, or run `bootstrap init`
# nothing but a comment
