package mgmt

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

// This file derives JSON schemas from the types of package api.

var (
	timeType    = reflect.TypeFor[api.Time]()
	headersType = reflect.TypeFor[api.Headers]()
)

func pointee(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// schemaOf returns the schema of the values of a type other than null.
func schemaOf(t reflect.Type) object {
	switch t = pointee(t); {
	case t == rawJSONType || t.Kind() == reflect.Interface:
		return object{}
	case t == timeType:
		return object{{"type", list{"integer", "string"}}, {"description", "Must be " + units.TimeSyntax + "."}}
	}
	switch t.Kind() {
	case reflect.Bool:
		return object{{"type", "boolean"}}
	case reflect.String:
		return object{{"type", "string"}}
	case reflect.Float64:
		return object{{"type", "number"}}
	case reflect.Slice:
		return object{{"type", "array"}, {"items", schemaOf(t.Elem())}}
	case reflect.Map:
		return object{{"type", "object"}, {"additionalProperties", schemaOf(t.Elem())}}
	case reflect.Struct:
		required, properties := list{}, object{}
		for _, f := range api.Fields(t) {
			if !f.Optional {
				required = append(required, f.Key)
			}
			if !f.InQuery {
				properties = append(properties, field{f.Key, fieldSchema(&f)})
			}
		}
		return object{{"type", "object"}, {"required", required}, {"properties", properties},
			{"additionalProperties", false}}
	}
	return object{{"type", "integer"}}
}

// emptyKeywords has the keyword of JSON Schema that, with the value 0, marks where an empty value has a meaning.
var emptyKeywords = map[any]string{"string": "minLength", "array": "minItems", "object": "minProperties"} // read-only

func allowsEmpty(schema object) bool {
	return slices.ContainsFunc([]any{"string", "array", "object"}, func(kind any) bool {
		return member(schema, emptyKeywords[kind]) == 0
	})
}

func fieldSchema(f *api.Field) object {
	schema := schemaOf(f.Type)
	var kinds list
	for kind := range strings.FieldsFuncSeq(f.Tag.Get("type"), func(r rune) bool { return r == ',' }) {
		kinds = append(kinds, kind)
	}
	if kind, ok := member(schema, "type").(string); ok && kinds == nil {
		if kinds = (list{kind}); f.Type.Kind() == reflect.Pointer && !f.OmitZero {
			kinds = append(kinds, "null")
		}
	}
	put := func(name string, value any) {
		if _, exists := schema.get(name); !exists {
			schema = append(schema, field{name: name})
		}
		schema.set(name, value)
	}
	if len(kinds) == 1 {
		put("type", kinds[0])
	} else if kinds != nil {
		put("type", kinds)
	}
	if f.Tag.Get("empty") != "" {
		put(emptyKeywords[kinds[0]], 0)
	}
	for _, names := range [][2]string{{"min", "minimum"}, {"max", "maximum"}, {"default", "default"}} {
		if n := f.Tag.Get(names[0]); n != "" {
			put(names[1], json.RawMessage(n))
		}
	}
	if text := f.Tag.Get("doc"); text != "" {
		put("description", strings.TrimSpace(text+" "+stringMember(schema, "description")))
	}
	return schema
}

// parameterSchemas returns the schema of each query parameter of the types.
func parameterSchemas(types ...reflect.Type) (all object) {
	for _, t := range types {
		for _, f := range api.Fields(t) {
			if f.InQuery {
				all = append(all, field{f.Key, fieldSchema(&f)})
			}
		}
	}
	return all
}
