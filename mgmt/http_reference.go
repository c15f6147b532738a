package mgmt

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"strings"
)

const referenceHead = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>HTTP API, Leveret</title>
<link rel="icon" href="../ui/icons.svg" type="image/svg+xml">
<link rel="stylesheet" href="../ui/css/tokens.css">
<link rel="stylesheet" href="../ui/css/base.css">
<link rel="stylesheet" href="../ui/css/reference.css">
<script src="../ui/js/theme.js"></script>
</head>
<body>
<main>
<p><a href="../">Management UI</a></p>
<h1>HTTP API</h1>
<p>This node serves the HTTP API of RabbitMQ's management plugin, and Leveret extensions below
<code>/api/leveret</code>. Requests and responses are JSON. Authenticate with HTTP basic authentication, and
percent-encode the names in a path: the virtual host <code>/</code> is <code>%2F</code>.</p>
<pre>curl -u guest:guest http://localhost:15672/api/queues/%2F</pre>
<p>Lists accept the query parameters <code>sort</code>, <code>sort_reverse</code> and <code>columns</code>. Lists of
queues, exchanges, connections, channels and virtual hosts also accept <code>page</code>, <code>page_size</code>,
<code>name</code> and <code>use_regex</code>.</p>
<p>See also the <a href="leveret/openapi.json">OpenAPI document</a>, the
<a href="https://github.com/leveretmq/leveret/blob/main/docs/reference/http-api.md">manual</a> and
<a href="../cli/index.html">rabbitmqadmin</a>.</p>
<table>
<thead><tr><th>Method</th><th>Path</th><th>Requires</th></tr></thead>
<tbody>
`

// accessNames are the names of the access levels in the reference and in the documentation.
var accessNames = map[accessLevel]string{
	accessPublic: "none", accessAnyTag: "any tag", accessMonitor: "monitoring", accessAdmin: "administrator",
	accessDownload: "administrator", accessVHost: "virtual host",
	accessVHostOrMonitor: "virtual host, or monitoring", accessPolicymaker: "policymaker",
	accessClient: "virtual host, without a tag",
}

// serveReference serves the list of endpoints at RabbitMQ's address for it, /api/index.html.
func (s *Server) serveReference(w http.ResponseWriter, r *http.Request) {
	c := s.newRequest(w, r)
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		(&endpoint{allow: "HEAD, GET, OPTIONS"}).serveOtherMethod(c)
		return
	}
	if s.opt.API.Restrictions.Reference {
		if err := c.login(); err != nil {
			c.fail(err)
			return
		}
	}
	var page strings.Builder
	page.WriteString(referenceHead)
	for _, r := range routes {
		fmt.Fprintf(&page, "<tr><td>%s</td><td><code>%s</code></td><td>%s</td></tr>\n",
			r.method, html.EscapeString(r.path), accessNames[r.access&^streamed])
	}
	page.WriteString("</tbody>\n</table>\n</main>\n</body>\n</html>\n")
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = io.WriteString(w, page.String()) // fails only if the client has disconnected
}
