package message

// Publish holds the arguments of basic.publish. The slices point into the
// frame. Route is the exchange and the routing key as two encoded short
// strings, as AppendRoute writes them.
type Publish struct {
	Exchange, RoutingKey, Route []byte
	Mandatory, Immediate        bool
}

// AppendRoute appends exchange and routing key as two encoded short strings.
func AppendRoute(dst []byte, exchange, routingKey string) []byte {
	return AppendShortString(AppendShortString(dst, exchange), routingKey)
}

// SplitRoute returns the two strings that AppendRoute encoded, or nil for both if route is
// malformed.
func SplitRoute(route []byte) (exchange, routingKey []byte) {
	d := Decoder{b: route}
	exchange, routingKey = d.shortstrView(), d.shortstrView()
	if d.err != nil {
		return nil, nil
	}
	return exchange, routingKey
}
