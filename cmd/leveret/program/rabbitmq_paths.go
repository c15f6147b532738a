package program

import (
	"os"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/upgrade"
)

// rabbitHome is the home directory of RabbitMQ's user.
const rabbitHome = "/var/lib/rabbitmq"

// asRabbitMQ sets the paths and the node name that RabbitMQ uses.
func asRabbitMQ(src *config.Sources) {
	src.Root = "/etc/rabbitmq"
	src.Default.DataDir = upgrade.DefaultDataDir(rabbitHome)
	src.Default.NodeName = "rabbit"
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// defaultPIDFile returns the path where scripts expect the PID file of RabbitMQ.
func defaultPIDFile(o config.Options) string {
	if upgrade.IsDefaultDataDir(rabbitHome, o.DataDir) {
		return rabbitHome + "/mnesia/" + o.NodeName + ".pid"
	}
	return o.DataDir + ".pid"
}
