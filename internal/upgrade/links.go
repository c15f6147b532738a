package upgrade

import (
	"encoding/json"

	"github.com/leveretmq/leveret/broker/meta"
)

// migrateLink pauses a shovel or an upstream that a build has stored without running it. Its record gets no digest, so
// the link has no owner, and connects to nothing until it is resumed.
func migrateLink(p *pass, link *meta.Parameter) {
	if link.Component != "shovel" && link.Component != "federation-upstream" {
		return
	}
	record := &meta.Parameter{ParameterName: meta.LinkRecordName(link.ParameterName)}
	var fields map[string]json.RawMessage
	if stored := find(p, record); stored == nil || json.Unmarshal(stored.Value, &fields) != nil || fields == nil {
		fields = map[string]json.RawMessage{}
	}
	if string(fields["digest"]) == `"`+meta.LinkDigest(link.Value)+`"` || string(fields["paused"]) == "true" {
		return
	}
	fields["paused"] = json.RawMessage("true")
	record.Value, _ = json.Marshal(fields) // they come from JSON
	p.put(record, "paused a link that an earlier build has stored without running it; resume or delete it",
		"vhost", link.VHost, "component", link.Component, "name", link.Name)
}
