package broker

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Definitions is the JSON document that an export writes and an import reads, with RabbitMQ's field
// names. An export of one virtual host has no users, virtual hosts, permissions or global
// parameters, and names the virtual host only in parameters and policies.
type Definitions struct {
	RabbitVersion    string              `json:"rabbit_version"`
	RabbitMQVersion  string              `json:"rabbitmq_version,omitempty"`
	ProductName      string              `json:"product_name,omitempty"`
	ProductVersion   string              `json:"product_version,omitempty"`
	Format           string              `json:"rabbitmq_definition_format,omitempty"`
	Cluster          string              `json:"original_cluster_name,omitempty"`
	Explanation      string              `json:"explanation,omitempty"`
	Users            []DefinedUser       `json:"users,omitzero"`
	VHosts           []DefinedVHost      `json:"vhosts,omitzero"`
	Permissions      []DefinedPermission `json:"permissions,omitzero"`
	TopicPermissions []DefinedTopic      `json:"topic_permissions,omitzero"`
	Parameters       []DefinedParameter  `json:"parameters"`
	GlobalParameters []DefinedGlobal     `json:"global_parameters,omitzero"`
	Policies         []DefinedPolicy     `json:"policies"`
	Queues           []DefinedQueue      `json:"queues"`
	Exchanges        []DefinedExchange   `json:"exchanges"`
	Bindings         []DefinedBinding    `json:"bindings"`
}

// DefinedUser is a user in definitions.
type DefinedUser struct {
	Name         string      `json:"name"`
	PasswordHash string      `json:"password_hash"`
	Algorithm    string      `json:"hashing_algorithm"`
	Tags         []string    `json:"tags"`
	Limits       meta.Limits `json:"limits"`
}

// DefinedVHost is a virtual host in definitions. Its limits are listed among the parameters.
type DefinedVHost struct {
	Name        string   `json:"name"`
	Description string   `json:"description"`
	Tags        []string `json:"tags"`
	// DefaultQueueType is "undefined" if the node's default applies.
	DefaultQueueType string           `json:"default_queue_type,omitempty"`
	Tracing          bool             `json:"tracing,omitempty"`
	Protected        bool             `json:"protected_from_deletion,omitempty"`
	Delayed          bool             `json:"delayed_default_exchange,omitempty"`
	Metadata         *DefinedMetadata `json:"metadata,omitempty"`
}

// DefinedMetadata is where RabbitMQ 4 expects the settings of a virtual host. It has the effective
// default queue type, because the importing node may have a different default.
type DefinedMetadata struct {
	Description      string   `json:"description"`
	Tags             []string `json:"tags"`
	DefaultQueueType string   `json:"default_queue_type"`
	Protected        bool     `json:"protected_from_deletion,omitempty"`
}

// DefinedPermission is a permission in definitions.
type DefinedPermission struct {
	User      string `json:"user"`
	VHost     string `json:"vhost"`
	Configure string `json:"configure"`
	Write     string `json:"write"`
	Read      string `json:"read"`
}

// DefinedTopic is a topic permission in definitions.
type DefinedTopic struct {
	User     string `json:"user"`
	VHost    string `json:"vhost"`
	Exchange string `json:"exchange"`
	Write    string `json:"write"`
	Read     string `json:"read"`
}

// DefinedParameter is a runtime parameter in definitions.
type DefinedParameter struct {
	Value     json.RawMessage `json:"value"`
	VHost     string          `json:"vhost"`
	Component string          `json:"component"`
	Name      string          `json:"name"`
	Paused    bool            `json:"paused,omitempty"` // of a shovel or an upstream; a Leveret extension
}

// DefinedGlobal is a global parameter in definitions.
type DefinedGlobal struct {
	Name  string          `json:"name"`
	Value json.RawMessage `json:"value"`
}

// DefinedPolicy is a policy in definitions. Operator policies are listed among the parameters.
type DefinedPolicy struct {
	VHost      string          `json:"vhost,omitempty"`
	Name       string          `json:"name"`
	Pattern    string          `json:"pattern"`
	ApplyTo    string          `json:"apply-to"`
	Definition json.RawMessage `json:"definition"`
	Priority   int64           `json:"priority"`
}

// DefinedQueue is a queue in definitions.
type DefinedQueue struct {
	Name       string          `json:"name"`
	VHost      string          `json:"vhost,omitempty"`
	Durable    bool            `json:"durable"`
	AutoDelete bool            `json:"auto_delete"`
	Arguments  json.RawMessage `json:"arguments"` // an object
}

// DefinedExchange is an exchange in definitions.
type DefinedExchange struct {
	Name       string          `json:"name"`
	VHost      string          `json:"vhost,omitempty"`
	Type       string          `json:"type"`
	Durable    bool            `json:"durable"`
	AutoDelete bool            `json:"auto_delete"`
	Internal   bool            `json:"internal"`
	Arguments  json.RawMessage `json:"arguments"` // an object
}

// DefinedBinding is a binding in definitions.
type DefinedBinding struct {
	Source      string          `json:"source"`
	VHost       string          `json:"vhost,omitempty"`
	Destination string          `json:"destination"`
	Kind        string          `json:"destination_type"` // queue or exchange
	RoutingKey  string          `json:"routing_key"`
	Arguments   json.RawMessage `json:"arguments"` // an object
}

// Export returns all definitions. Like RabbitMQ, it omits exclusive queues, their bindings, and
// predeclared exchanges.
func (b *Broker) Export() Definitions {
	cluster := b.Nodes.ClusterName()
	d := Definitions{RabbitMQVersion: b.Compat.reportedVersion, ProductName: "Leveret", ProductVersion: Version,
		Format: "cluster", Cluster: cluster, Explanation: "Definitions of cluster '" + cluster + "'",
		Users: []DefinedUser{}, VHosts: []DefinedVHost{}, Permissions: []DefinedPermission{},
		TopicPermissions: []DefinedTopic{}, GlobalParameters: []DefinedGlobal{}}
	for _, u := range b.Users.List() {
		d.Users = append(d.Users, DefinedUser{u.Name, u.PasswordHash, u.Algorithm,
			nonNilTags(u.Tags), nonNilLimits(u.Limits)})
	}
	for _, v := range b.VHosts.List() {
		def := definedVHost(&v)
		def.DefaultQueueType, def.Metadata = cmp.Or(v.DefaultQueueType, "undefined"), b.metadataOf(&v)
		d.VHosts = append(d.VHosts, def)
	}
	for _, p := range b.Users.Permissions() {
		d.Permissions = append(d.Permissions, DefinedPermission(p))
	}
	for _, p := range b.Users.TopicPermissions() {
		d.TopicPermissions = append(d.TopicPermissions, DefinedTopic{p.User, p.VHost, p.Exchange, p.Write, p.Read})
	}
	for _, p := range b.Parameters.ListGlobal() {
		if p.Name != meta.ImportedHashParameter {
			d.GlobalParameters = append(d.GlobalParameters, DefinedGlobal(p))
		}
	}
	b.export(&d, "")
	return d
}

// ExportVHost returns the definitions of one virtual host. It returns a NotFound *Error if the
// virtual host does not exist.
func (b *Broker) ExportVHost(name string) (Definitions, error) {
	var d Definitions
	if _, err := b.VHosts.Get(name); err != nil {
		return d, err
	}
	b.export(&d, name)
	return d, nil
}

// export adds the contents of the virtual host only to d, or those of all virtual hosts if only is
// empty.
func (b *Broker) export(d *Definitions, only string) {
	d.RabbitVersion = b.Compat.reportedVersion
	d.Parameters, d.Policies = []DefinedParameter{}, []DefinedPolicy{}
	for _, p := range b.Parameters.List("") {
		if only == "" || p.VHost == only {
			paused := IsLinkComponent(p.Component) && b.Links.Record(p).Paused
			d.Parameters = append(d.Parameters, DefinedParameter{p.Value, p.VHost, p.Component, p.Name, paused})
		}
	}
	for _, p := range b.Policies.List(false) {
		if only == "" || p.VHost == only {
			d.Policies = append(d.Policies,
				DefinedPolicy{p.VHost, p.Name, p.Pattern, p.ApplyTo, p.Definition, p.Priority})
		}
	}
	d.Queues, d.Exchanges, d.Bindings = []DefinedQueue{}, []DefinedExchange{}, []DefinedBinding{}
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, q := range b.meta.Queues {
		if (only == "" || q.VHost == only) && !q.Exclusive && !isStateQueue(q) {
			d.Queues = append(d.Queues, DefinedQueue{q.Name, exportedVHostName(only, q.VHost), q.Durable, q.AutoDelete,
				jsonOfTable(exportedArguments(q))})
		}
	}
	for n, x := range b.meta.Exchanges {
		if only != "" && x.VHost != only {
			continue
		}
		if !isPredeclared(x.Name) {
			d.Exchanges = append(d.Exchanges, DefinedExchange{x.Name, exportedVHostName(only, x.VHost), x.Kind,
				x.Durable, x.AutoDelete, x.Internal, jsonOfTable(x.Arguments)})
		}
		for _, bd := range b.meta.BindingsFrom(n) {
			if q := b.meta.Queues[meta.Name{VHost: bd.VHost, Name: bd.Dest}]; bd.ToExchange || !q.Exclusive {
				d.Bindings = append(d.Bindings, definedBinding(bd, exportedVHostName(only, bd.VHost)))
			}
		}
	}
	d.sort()
}

// exportedArguments always includes the type, which a node with another default would otherwise change on import.
func exportedArguments(q *meta.Queue) message.Table {
	if _, given := q.Arguments.Get("x-queue-type"); given {
		return q.Arguments
	}
	return append(slices.Clip(q.Arguments), message.Field{Name: "x-queue-type", Value: "classic"})
}

func definedVHost(v *meta.VHost) DefinedVHost {
	return DefinedVHost{Name: v.Name, Description: v.Description, Tags: nonNilTags(v.Tags),
		DefaultQueueType: v.DefaultQueueType, Tracing: v.Tracing, Protected: v.Protected, Delayed: v.Delayed}
}

func (b *Broker) metadataOf(v *meta.VHost) *DefinedMetadata {
	return &DefinedMetadata{v.Description, nonNilTags(v.Tags), b.VHosts.DefaultQueueType(v.Name), v.Protected}
}

func definedBinding(bd *meta.Binding, vhost string) DefinedBinding {
	kind := "queue"
	if bd.ToExchange {
		kind = "exchange"
	}
	return DefinedBinding{bd.Source, vhost, bd.Dest, kind, bd.Key, jsonOfTable(bd.Arguments)}
}

// exportedVHostName returns the virtual host name to write in a definition. An export of one
// virtual host omits the name.
func exportedVHostName(only, vhost string) string {
	if only != "" {
		return ""
	}
	return vhost
}

// isPredeclared reports whether an exchange is omitted from exports. RabbitMQ omits all names that
// start with "amq.".
func isPredeclared(exchange string) bool {
	return exchange == "" || strings.HasPrefix(exchange, "amq.")
}

// nonNilTags returns a non-nil copy of tags, so that the JSON has a list instead of null.
func nonNilTags(tags []string) []string { return append([]string{}, tags...) }

// nonNilLimits never returns nil, so that the JSON has an object instead of null.
func nonNilLimits(l meta.Limits) meta.Limits {
	if l == nil {
		return meta.Limits{}
	}
	return l
}

// sort puts the definitions in a fixed order, so that two exports of the same state are equal.
func (d *Definitions) sort() {
	slices.SortFunc(d.Parameters, func(x, y DefinedParameter) int {
		return cmp.Or(strings.Compare(x.Component, y.Component), strings.Compare(x.VHost, y.VHost),
			strings.Compare(x.Name, y.Name))
	})
	slices.SortFunc(d.Queues, func(x, y DefinedQueue) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Name, y.Name))
	})
	slices.SortFunc(d.Exchanges, func(x, y DefinedExchange) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Name, y.Name))
	})
	slices.SortFunc(d.Bindings, func(x, y DefinedBinding) int {
		return cmp.Or(strings.Compare(x.VHost, y.VHost), strings.Compare(x.Source, y.Source),
			strings.Compare(x.Kind, y.Kind),
			strings.Compare(x.Destination, y.Destination), strings.Compare(x.RoutingKey, y.RoutingKey),
			strings.Compare(string(x.Arguments), string(y.Arguments)))
	})
}
