package broker

// Decoding JSON takes up to a hundred times its size, because each small object becomes a map. Its shape tells the cost
// beforehand.

// MaxJSONDepth is the maximum nesting depth of JSON from clients. It is enough for the deepest AMQP
// field table that the broker accepts.
const MaxJSONDepth = 200

// JSONSize is the size of a JSON value.
type JSONSize struct {
	Bytes  int // without the white space between tokens; an escape sequence counts as at most two bytes
	Values int // all nested members and elements; an empty object or list counts as having one
}

// JSONShape describes a JSON text.
type JSONShape struct {
	JSONSize
	Depth int
	// Members counts the members or elements of the outermost value, and Items theirs, such as imported queues.
	Members, Items int
	// LargestItem has the highest numbers of any items, and LongestItem is the text of the one with the most bytes.
	LargestItem JSONSize
	LongestItem []byte
}

// MeasureJSON allocates nothing. raw need not be valid JSON. The other results are incomplete if Depth exceeds
// MaxJSONDepth.
func MeasureJSON(raw []byte) (s JSONShape) {
	const itemDepth = 2
	depth, itemStart, beforeItem := 0, 0, JSONSize{}
	for n := 0; n < len(raw) && depth <= MaxJSONDepth; n++ {
		c := raw[n]
		if depth == itemDepth && (c == ',' || c == ']' || c == '}') {
			s.LargestItem.Values = max(s.LargestItem.Values, s.Values-beforeItem.Values)
			if size := s.Bytes - beforeItem.Bytes; size > s.LargestItem.Bytes {
				s.LargestItem.Bytes, s.LongestItem = size, raw[itemStart:n]
			}
		}
		switch s.Bytes++; c {
		case ' ', '\t', '\r', '\n':
			s.Bytes--
		case '"':
			end, size := measureString(raw, n+1)
			n, s.Bytes = end, s.Bytes+size+1
		case ']', '}':
			depth--
		case '[', '{':
			depth++
			s.Depth = max(s.Depth, depth)
			fallthrough
		case ',':
			if s.Values++; depth == itemDepth {
				s.Items, itemStart, beforeItem = s.Items+1, n+1, s.JSONSize
			} else if depth == 1 {
				s.Members++
			}
		}
	}
	return s
}

// measureString returns the index of the closing quote, and the size of the text before it.
func measureString(raw []byte, n int) (end, size int) {
	for ; n < len(raw) && raw[n] != '"'; n, size = n+1, size+1 {
		if raw[n] != '\\' {
			continue
		}
		if n++; n+4 < len(raw) && raw[n] == 'u' {
			size += boolToInt(raw[n+1] != '0' || raw[n+2] != '0')
			n += 4
		}
	}
	return n, size
}
