//go:build !unix

package config

// inheritOwner does nothing, because a new file inherits the permissions of its directory.
func inheritOwner(string, func(uid, gid int) error) {}
