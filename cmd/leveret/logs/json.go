package logs

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
)

// jsonField is one member of a JSON record.
type jsonField struct {
	name  string
	value any
}

// appendJSON appends the record as a JSON object. By default, it has RabbitMQ's five fields and then
// the attributes.
func (f *format) appendJSON(b []byte, l record) []byte {
	fields := []jsonField{{"time", f.timestamp(l.time)}, {"level", f.level(l)}, {"msg", f.oneLine(l.text)},
		{"domain", l.fullDomain()}, {"pid", l.pid}}
	for _, name := range []string{levelName(l.level), "*"} {
		if n, ok := f.Verbosity[name]; ok {
			fields = append(fields, jsonField{"verbosity", n})
			break
		}
	}
	for _, a := range l.attrs {
		fields = append(fields, jsonField{a.Key, jsonValue(a.Value.Resolve())})
	}
	b = append(b, '{')
	for _, field := range f.mapFields(fields) {
		b = appendField(b, field.name, field.value)
	}
	return append(bytes.TrimSuffix(b, []byte(",")), "}\n"...)
}

// mapFields applies the field map. The listed fields come first, in the order of the map.
func (f *format) mapFields(rest []jsonField) (mapped []jsonField) {
	for _, m := range f.FieldMap {
		if n := slices.IndexFunc(rest, func(field jsonField) bool { return field.name == m[0] }); n >= 0 {
			if m[1] != "-" {
				mapped = append(mapped, jsonField{m[1], rest[n].value})
			}
			rest = slices.Delete(rest, n, n+1)
		}
	}
	if slices.Contains(f.FieldMap, [2]string{"*", "-"}) {
		return mapped
	}
	return append(mapped, rest...)
}

// appendField appends "name":value and a comma.
func appendField(b []byte, name string, value any) []byte {
	encoded, err := encode(value)
	if err != nil {
		encoded, _ = encode(err.Error()) // cannot fail for a string
	}
	key, _ := encode(name)
	b = append(append(b, key...), ':')
	return append(append(b, encoded...), ',')
}

// encode is json.Marshal without HTML escaping, so that a search for <0.1.0> matches.
func encode(value any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(value)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// jsonValue returns numbers and booleans unchanged, and any other value as a string.
func jsonValue(v slog.Value) any {
	switch v.Kind() {
	case slog.KindBool, slog.KindInt64, slog.KindUint64, slog.KindFloat64:
		return v.Any()
	}
	return strings.ToValidUTF8(v.String(), "\ufffd")
}
