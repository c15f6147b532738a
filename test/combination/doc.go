// Package combination runs random combinations of features, and accounts for every confirmed message.
//
// All combinations share one topology, whose parts in brackets are optional:
//
//	publisher → [exchange, link or relay] → work queue → workers
//	                                            ├→ [dead-letter queue]
//	                                            └→ [history stream, archive or export]
//
// A seed draws rows from the table in features.go (draw.go). The rows write a plan: settings, rounds of
// messages, commands and faults, and the rules by which a message may disappear (plan.go, rules.go). Up to
// here, everything is a pure function of the seed. A run carries out the plan in virtual time (run.go,
// steps.go, audit.go), and its clients (clients.go) record what they see in a ledger, which judges the
// result (ledger.go). MQTT clients and a schedule beside that topology meet the same faults, and have checks of
// their own (sessions.go, wills.go, schedules.go).
package combination
