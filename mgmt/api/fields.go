package api

import (
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"sync"
)

// Field is a JSON member or a query parameter of a struct.
type Field struct {
	reflect.StructField
	Key      string // its name in the API
	InQuery  bool
	Optional bool // it may be absent
	OmitZero bool // it is absent if it has the zero value
}

var fieldsByType sync.Map // of []Field

// Fields returns the fields of a struct in the order of their declaration, including those of embedded structs. The
// result is read-only.
func Fields(t reflect.Type) []Field {
	if all, ok := fieldsByType.Load(t); ok {
		return all.([]Field)
	}
	var all []Field
	for _, s := range reflect.VisibleFields(t) {
		key, option, _ := strings.Cut(s.Tag.Get("json"), ",")
		f := Field{StructField: s, Key: key, OmitZero: option == "omitzero"}
		if name := s.Tag.Get("query"); name != "" {
			f.Key, f.InQuery, f.OmitZero = name, true, true
		}
		_, isPresent := f.In(reflect.Zero(t))
		if f.Optional = !isPresent; f.Key != "" && f.Key != "-" {
			all = append(all, f)
		}
	}
	fieldsByType.Store(t, all)
	return all
}

// In returns the field of the struct v, unless it is absent.
func (f *Field) In(v reflect.Value) (_ reflect.Value, isPresent bool) {
	v, err := v.FieldByIndexErr(f.Index)
	return v, err == nil && (!f.OmitZero || !v.IsZero())
}

// Query returns the query parameters of a request. It omits zero values, for which the server uses its defaults.
func Query(request any) url.Values {
	query, v := url.Values{}, reflect.Indirect(reflect.ValueOf(request))
	for _, f := range Fields(v.Type()) {
		value, isPresent := f.In(v)
		if !f.InQuery || !isPresent {
			continue
		}
		if headers, ok := value.Interface().(Headers); ok {
			for name, text := range headers {
				query.Set(f.Key+"."+name, text)
			}
		} else {
			query.Set(f.Key, fmt.Sprint(reflect.Indirect(value)))
		}
	}
	return query
}

// Time is a time in a request, in any form of package units: Unix milliseconds, a date, now, or a duration.
type Time string

// Headers holds the query parameters header.NAME=VALUE by name.
type Headers map[string]string

// Seen is the query with which a request that removes messages states how many its user has agreed to.
type Seen struct {
	Messages *int `query:"seen_messages"`
}

// Columns is a query that every GET accepts.
type Columns struct {
	Columns string `query:"columns" empty:"ok"`
}

// ListQuery is a query that every list accepts.
type ListQuery struct {
	Sort        string `query:"sort" empty:"ok"`
	SortReverse bool   `query:"sort_reverse"`
	Page        int    `query:"page"`
	PageSize    int    `query:"page_size"`
	Name        string `query:"name" empty:"ok"`
	UseRegex    bool   `query:"use_regex"`
	AllNodes    bool   `query:"all_nodes"`
}
