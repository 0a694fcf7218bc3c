"""An implementation of Go's text/template, the template language of kwok's Stage resources and of scheduler_perf's object templates.

    Template("{{ range .items }}{{ .name | Quote }} {{ end }}", {"Quote": ...}).render(data)

A template renders JSON values to a string. An unknown function is a parse error with a line number. Jinja implements a different language,
and a binding to Go's package would need a Go compiler.

Specification: pkg.go.dev/text/template; functions of Masterminds/sprig that take and return plain values (``functions.py``).
"""

from kubesim.api.go_template.errors import TemplateError
from kubesim.api.go_template.evaluation import Template

__all__ = ["Template", "TemplateError"]
