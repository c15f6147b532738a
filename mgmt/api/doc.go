// Package api declares the requests and responses of the endpoints below /api/leveret. The server decodes, validates,
// encodes and documents them from these types alone, and the CLI tools use the same types. It imports no part of the
// broker.
//
// # Responses
//
// A field is the JSON member that its tag json names. A nil pointer is null. A member is absent if it has the option
// omitzero and the zero value, or if it belongs to an embedded pointer that is nil. A nil slice is an empty list.
// Times are in Unix milliseconds. The tag doc is the description in the OpenAPI document.
//
// Nodes also read each other's responses, so a member can be added, but not renamed or removed.
//
// # Requests
//
// One struct has the query parameters, with the tag query, and the members of the body. A member without omitzero is
// required. Unknown names, nulls and empty values are refused. These tags refine that:
//
//	min, max   the range of an integer
//	default    the value of an integer parameter that is absent
//	unit       an integer of bytes, seconds or milliseconds, which can also be given as 1kB or 1h30m
//	invalid    the error for a value of the wrong type or range; one that starts with "must" follows the name
//	empty      "ok" if an empty string, list or object has a meaning
//	missing    "invalid" if a request without this required member gets the error of an invalid value
//	type       the JSON types, separated by commas, if the Go type does not tell them
package api
