package upgrade

// IsRetiredParameter reports whether a global parameter is one with which earlier builds recorded the first use of a
// feature, to keep older nodes out. Such parameters stay hidden, and have no other effect.
func IsRetiredParameter(name string) bool {
	switch name {
	case "internal_work_settings", "internal_native_messages", "internal_mqtt", "internal_schedules",
		"internal_attached_archives", "internal_paused_links", "internal_time_histograms",
		"internal_deduplication_policies":
		return true
	}
	return false
}
