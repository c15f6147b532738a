package mgmt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

// decode fills in a request of package api, whose documentation explains the tags. checkInput has checked the names.
func (c *request) decode(in reflect.Value) error {
	if err := decodeQuery(c.query, in); err != nil {
		return err
	}
	if !slices.ContainsFunc(api.Fields(in.Type()), func(f api.Field) bool { return !f.InQuery }) {
		return nil
	}
	b, err := c.readObject()
	if err = cmp.Or(err, decodeBody(b, in, "")); err != nil {
		return cmp.Or(c.checkVHost(), err)
	}
	return nil
}

// unitsByTag has the values of the tag unit. It is read-only.
var unitsByTag = map[string]units.Unit{
	"bytes": units.Bytes, "seconds": units.Seconds, "milliseconds": units.Milliseconds,
}

func decodeQuery(query url.Values, in reflect.Value) error {
	for _, f := range api.Fields(in.Type()) {
		v, text := in.FieldByIndex(f.Index), f.Tag.Get("default")
		if query.Has(f.Key) {
			text = query.Get(f.Key)
		}
		switch {
		case !f.InQuery:
		case f.Type == headersType:
			headers := api.Headers{}
			for name := range query {
				if header, ok := strings.CutPrefix(name, f.Key+"."); ok {
					headers[header] = query.Get(name)
				}
			}
			v.Set(reflect.ValueOf(headers))
		case text != "" || query.Has(f.Key):
			if err := decodeParameter(text, &f, allocated(v)); err != nil {
				return err
			}
		}
	}
	return nil
}

func decodeParameter(text string, f *api.Field, v reflect.Value) error {
	switch v.Kind() {
	case reflect.String:
		v.SetString(text)
	case reflect.Bool:
		v.SetBool(text == "true")
	default:
		n, err := strconv.ParseUint(text, 10, 64)
		if u, hasUnit := unitsByTag[f.Tag.Get("unit")]; hasUnit {
			if quantity, unitErr := u.Parse(text); unitErr == nil {
				n, err = uint64(quantity), nil
			} else if u.Explain(text) != nil {
				return badField(f.Key, unitErr.Error())
			}
		}
		if err != nil || !setInRange(v, f, n) {
			return invalidValue(f, f.Key)
		}
	}
	return nil
}

// decodeBody fills in a struct from an object. prefix precedes the name of a member in an error.
func decodeBody(b jsonBody, in reflect.Value, prefix string) error {
	var required []string
	fields := api.Fields(in.Type())
	for _, f := range fields {
		if !f.Optional && f.Tag.Get("missing") == "" {
			required = append(required, f.Key)
		}
	}
	if err := b.require(required); err != nil {
		return err
	}
	for _, f := range fields {
		if f.InQuery || f.Optional && b[f.Key] == nil {
			continue
		}
		if err := decodeMember(b, &f, allocated(in.FieldByIndex(f.Index)), prefix+f.Key); err != nil {
			return err
		}
	}
	return nil
}

func decodeMember(b jsonBody, f *api.Field, v reflect.Value, path string) error {
	switch to := v.Addr().Interface(); {
	case v.Type() == timeType:
		v.SetString(b.getText(f.Key))
	case f.Tag.Get("min") != "":
		n, err := b.getInt(f.Key)
		if u, hasUnit := unitsByTag[f.Tag.Get("unit")]; hasUnit {
			n, err = b.getQuantity(f.Key, u)
		}
		if err != nil || n < 0 || !setInRange(v, f, uint64(n)) {
			return invalidValue(f, path)
		}
	case v.Kind() == reflect.Struct && f.Tag.Get("type") == "":
		inner, err := parseObject(b[f.Key])
		if err != nil {
			return badRequest(path + " must be an object")
		}
		return decodeBody(inner, v, path+".")
	case f.Tag.Get("invalid") != "" || v.Type() == rawJSONType:
		if json.Unmarshal(b[f.Key], to) != nil {
			return invalidValue(f, path)
		}
	default: // with the errors and the leniency of RabbitMQ's routes
		var err error
		switch to := to.(type) {
		case *string:
			*to, err = b.getString(f.Key)
		case *bool:
			*to, err = b.getBool(f.Key)
		case *int64:
			*to, err = b.getInt(f.Key)
		default:
			if json.Unmarshal(b[f.Key], to) != nil {
				err = badField(path, "has the wrong type")
			}
		}
		return err
	}
	return nil
}

// allocated returns v, or the new target of v if that is a pointer.
func allocated(v reflect.Value) reflect.Value {
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
	}
	return reflect.Indirect(v)
}

// rangeOf returns the tags min and max. Their defaults are 0, and the largest value of the field's type.
func rangeOf(f *api.Field) (least, most uint64) {
	least, _ = strconv.ParseUint(f.Tag.Get("min"), 10, 64)
	if most, err := strconv.ParseUint(f.Tag.Get("max"), 10, 64); err == nil {
		return least, most
	}
	if reflect.Zero(pointee(f.Type)).CanUint() {
		return least, math.MaxUint64
	}
	return least, math.MaxInt64
}

func setInRange(v reflect.Value, f *api.Field, n uint64) bool {
	v.Set(reflect.ValueOf(n).Convert(v.Type()))
	least, most := rangeOf(f)
	return least <= n && n <= most
}

func invalidValue(f *api.Field, path string) error {
	least, most := rangeOf(f)
	text := cmp.Or(f.Tag.Get("invalid"), fmt.Sprintf("must be an integer from %d to %d", least, most))
	if strings.HasPrefix(text, "must") {
		return badField(path, text)
	}
	return badRequest(text)
}
