package frontend

// Address is where clients reach a node. Nodes exchange it as JSON, so the field names must not change.
type Address struct {
	Host string
	Port int
}
