package config

import (
	"strings"
	"testing"
)

func TestCookieFileHidesArgument(t *testing.T) {
	for argument, want := range map[string]bool{"wafer": true, "biscuit": false} {
		o, err := loadCluster(t, "", "HOME=DIR/home", "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-setcookie "+argument)
		warnings := strings.Join(o.Warnings, "\n")
		if err != "" || string(o.Cluster.Secret) != "biscuit" || strings.Contains(warnings, "-setcookie is ignored") != want ||
			strings.Contains(warnings, argument) {
			t.Errorf("%s: secret %q, error %q, warnings %q", argument, o.Cluster.Secret, err, warnings)
		}
	}
}
