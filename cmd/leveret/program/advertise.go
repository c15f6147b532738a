package program

import "github.com/leveretmq/leveret/cmd/leveret/config"

// applyAdvertised passes the advertised addresses of o that settings have changed to the running broker.
func (n *node) applyAdvertised(o config.Options, settings []config.Setting) (err error) {
	if n.server == nil {
		return nil
	}
	for _, s := range settings {
		switch s.Key {
		case "kafka.advertised_host", "kafka.advertised_port":
			err = n.server.SetAdvertisedAddress("kafka", o.Kafka.AdvertisedHost, o.Kafka.AdvertisedPort)
		case "stream.advertised_host", "stream.advertised_port":
			err = n.server.SetAdvertisedAddress("stream", o.Stream.AdvertisedHost, o.Stream.AdvertisedPort)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
