package amqp10

// AppendMergedMap appends a map with the pairs of base and then those of added, in their original
// encodings. Of several pairs with equal keys, only the last remains. A value that is not a Map
// counts as empty.
func AppendMergedMap(dst []byte, base, added Value) []byte {
	type pair struct {
		key     mapKey
		encoded []byte
	}
	var pairs []pair
	last := map[mapKey]int{}
	for _, m := range [...]Value{base, added} {
		for e := m.Elements(); m.Type() == Map && e.Len() > 0; {
			from := e.data
			key, _ := keyOf(e.Next()), e.Next()
			last[key] = len(pairs)
			pairs = append(pairs, pair{key, from[:len(from)-len(e.data)]})
		}
	}
	dst, start := Begin(dst)
	for i, p := range pairs {
		if last[p.key] == i {
			dst = append(dst, p.encoded...)
		}
	}
	return EndMap(dst, start, len(last))
}

// mapKey is a comparable form of a map key. For the types that annotations have as keys, it does not
// depend on the encoding.
type mapKey struct {
	kind   Type
	number uint64
	data   string
}

func keyOf(v Value) mapKey {
	switch t := v.Type(); t {
	case Ulong:
		return mapKey{kind: t, number: v.Uint()}
	case Symbol, String:
		return mapKey{kind: t, data: string(v.data())}
	default:
		return mapKey{t, uint64(v.code), string(v.data())}
	}
}
