package wire

// MaxFilters is the most topic filters in one SUBSCRIBE or UNSUBSCRIBE packet. A decoded filter is up to ten times
// the size of its encoding, so the packet size alone would bound the memory poorly.
const MaxFilters = 100_000

// Subscription is one topic filter of a SUBSCRIBE packet, with its options.
type Subscription struct {
	Filter                     string
	QoS                        byte
	NoLocal, RetainAsPublished bool
	RetainHandling             byte   // send retained messages: 0 = always, 1 = if the subscription is new, 2 = never
	ID                         uint32 // the subscription identifier; 0 = none
}

// ParseSubscribe decodes the body of a SUBSCRIBE packet. It does not check the syntax of the filters.
func ParseSubscribe(body []byte, v Version) (id uint16, subs []Subscription, err error) {
	r := reader{b: body, packet: TypeSubscribe}
	id = r.packetID()
	var subscriptionID uint32
	reserved := byte(0xFC)
	if v == V5 {
		reserved = 0xC0
		p := r.properties(inSubscribe)
		for p.next() {
			if p.id == PropSubscriptionID {
				subscriptionID = p.number
			}
		}
		r.finish(&p)
	}
	for r.moreFilters(len(subs)) {
		filter, options := r.text("topic filter"), r.uint8("subscription options field")
		s := Subscription{Filter: string(filter), QoS: options & 3, NoLocal: options&4 != 0,
			RetainAsPublished: options&8 != 0, RetainHandling: options >> 4 & 3, ID: subscriptionID}
		switch {
		case options&reserved != 0:
			r.fail(MalformedPacket, "reserved bits of the subscription options are set")
		case s.QoS == 3:
			r.fail(ProtocolError, "a subscription has QoS 3")
		case s.RetainHandling == 3:
			r.fail(ProtocolError, "a subscription has retain handling 3")
		}
		subs = append(subs, s)
	}
	if r.err != nil {
		return id, nil, r.err
	}
	return id, subs, nil
}

// ParseUnsubscribe decodes the body of an UNSUBSCRIBE packet. It does not check the syntax of the filters.
func ParseUnsubscribe(body []byte, v Version) (id uint16, filters []string, err error) {
	r := reader{b: body, packet: TypeUnsubscribe}
	id = r.packetID()
	if v == V5 {
		p := r.properties(inAll)
		r.finish(&p)
	}
	for r.moreFilters(len(filters)) {
		filters = append(filters, string(r.text("topic filter")))
	}
	if r.err != nil {
		return id, nil, r.err
	}
	return id, filters, nil
}

// moreFilters reports whether another filter follows the first n, and checks their number.
func (r *reader) moreFilters(n int) bool {
	switch {
	case n == 0 && len(r.b) == 0:
		r.fail(ProtocolError, "there is no topic filter")
	case n == MaxFilters && len(r.b) > 0:
		r.fail(QuotaExceeded, "there are more than %d topic filters; send several packets", MaxFilters)
	}
	return len(r.b) > 0
}
