package api

// FindingsQuery is the request of GET attention. The response is a list of diagnose.Finding.
type FindingsQuery struct {
	All bool `query:"all"` // every finding of a queue, and not only the worst
}
