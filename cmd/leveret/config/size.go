package config

// ParseSize parses a size in bytes with one of RabbitMQ's units, such as 500mb or 2GiB.
func ParseSize(text string) (uint64, bool) { return parseSize(text) }
