{{- /* The names that the proxies serve with TLS, also those of the user's Caddyfile, as JSON:
{name: {"tls": its source, "file": the path of its stored certificate without extension, or ""}}.
After a change of the issuer, the former certificate is used until there is a new one. */ -}}
{{- $settings := readFile "/srv/settings.json" | fromJson -}}
{{- $folders := listFiles "/data/caddy/certificates" -}}
{{- $sites := dict -}}
{{- range (readFile "/data/entry.json" | fromJson).apps.http.servers }}{{ if has ":443" .listen -}}
  {{- range .routes }}{{ range .match }}{{ range $name := .host -}}
    {{- $tls := get $settings.sites $name | default $settings.default -}}
    {{- $stored := replace "*" "wildcard_" $name }}{{ $file := "" -}}
    {{- if ne $tls "own" }}{{ range append $folders (get $settings.folders $tls) -}}
      {{- $path := printf "/data/caddy/certificates/%s/%s/%s" . $stored $stored -}}
      {{- if fileExists (print $path ".crt") }}{{ $file = $path }}{{ end -}}
    {{- end }}{{ end -}}
    {{- $_ := set $sites $name (dict "tls" $tls "file" $file) -}}
  {{- end }}{{ end }}{{ end -}}
{{- end }}{{ end -}}
{{- toJson $sites -}}
