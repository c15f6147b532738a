package mgmt

import "testing"

func TestPruningNeedsPermissionsAndSeenMessages(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const path, queues = "/api/definitions/%2F?prune=true", `{"queues":[{"name":"q","durable":true}],`
		const limit = `{"name":"cap","pattern":"q","definition":{"max-length":1}}`
		ts.do("POST", "/api/definitions/%2F", queues+`"policies":[`+limit+`,
			{"name":"wide","pattern":"q","priority":1,"definition":{"max-length":9}}],
			"bindings":[{"source":"amq.topic","destination":"q","destination_type":"queue","routing_key":"k"}]}`)
		ts.publish("q", 4)
		ts.do("PUT", "/api/users/ann", `{"password":"ann","tags":"administrator"}`)
		ts.do("PUT", "/api/users/pol", `{"password":"pol","tags":"policymaker"}`)
		const unbinding, capping = queues + `"bindings":[]}`, queues + `"policies":[` + limit + `]}`
		const all = `{"configure":".*","write":".*","read":".*"}`
		ts.checkCalls([]streamCall{
			{"guest", "PUT", "/api/permissions/%2F/pol", all, 201, ``},
			{"pol", "POST", path, capping, 401, ``},
			{"ann", "POST", path, unbinding, 401, `needs permissions in virtual host`},
			{"guest", "PUT", "/api/permissions/%2F/ann", `{"configure":".*","write":"^other","read":".*"}`, 201, ``},
			{"ann", "POST", path + "&dry_run=true", unbinding, 401, `to queue 'q'`},
			{"guest", "PUT", "/api/permissions/%2F/ann", all, 204, ``},
			{"guest", "PUT", "/api/topic-permissions/%2F/ann", `{"exchange":"amq.topic","write":"","read":"^other"}`, 201, ``},
			{"ann", "POST", path, unbinding, 401, `to topic 'k'`},
			{"guest", "POST", "/api/definitions/%2F?prune=yes", unbinding, 400, `true or false`},
			{"guest", "POST", path, `{"queues":[{"name":"q"}],"bindings":[]}`, 400, `prune_refused`},
			{"guest", "POST", "/api/definitions/%2F?report=true", unbinding, 200, `"pruned":0`},
			{"guest", "POST", path + "&report=true", unbinding, 200, `"pruned":1`},

			{"ann", "POST", path + "&dry_run=true", capping, 200, `"dropped":3`},
			{"ann", "POST", path + "&seen_messages=0", capping, 409, `"messages":3`},
			{"ann", "GET", "/api/policies/%2F/wide", "", 200, ``},
			{"ann", "POST", path + "&seen_messages=3", capping, 204, ``},
			{"ann", "GET", "/api/policies/%2F/wide", "", 404, ``},
		})
	})
}
