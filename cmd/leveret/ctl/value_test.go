package ctl

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// FuzzParse checks that Parse reads what package json reads.
func FuzzParse(f *testing.F) {
	for _, text := range []string{`-1.5E+3`, `"\\\"\u00e4\ud800"`, "\"\xff\"", `[[],{},"",null,true,false,0]`,
		" {\t\"a\" : [ 1 , 2 ] ,\r\n\" ,:\":\" ,:}\", \"\\u0061\":{\"\":1} } ", ``, `{"a":`, `[1,]`, `1 2`} {
		f.Add([]byte(text))
	}
	decode := func(text []byte) (v any) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		_ = d.Decode(&v) // the text is valid
		return v
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		v, err := Parse(text)
		if (err == nil) != json.Valid(text) ||
			err == nil && !reflect.DeepEqual(decode(appendJSON(nil, v)), decode(text)) {
			t.Errorf("%q: got %#v, error %v", text, v, err)
		}
	})
}

func TestParseAllocatesLittle(t *testing.T) {
	row := []byte(`{"name":"orders","vhost":"/","durable":true,"messages":12}`)
	if n := testing.AllocsPerRun(10, func() { _, _ = Parse(row) }); n > 12 {
		t.Errorf("%v allocations", n)
	}
}
