package program

import "github.com/leveretmq/leveret/cmd/leveret/config"

// applyAdvertised passes the advertised addresses of o that settings have changed to the running broker.
func (n *node) applyAdvertised(o config.Options, settings []config.Setting) (err error) {
	if n.server == nil {
		return nil
	}
	so := serverOptions(o, nil)
	for _, s := range settings {
		switch s.Key {
		case "kafka.advertised_host", "kafka.advertised_port":
			err = n.server.SetAdvertisedAddress("kafka", so.Kafka.AdvertisedHost, so.Kafka.AdvertisedPort)
		case "stream.advertised_host", "stream.advertised_port":
			err = n.server.SetAdvertisedAddress("stream", so.Stream.AdvertisedHost, so.Stream.AdvertisedPort)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
