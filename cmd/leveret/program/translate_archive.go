package program

import (
	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/cmd/leveret/config"
)

func objectStores(configured []config.ObjectStore) (stores map[string]archive.ObjectStore) {
	for _, s := range configured {
		if stores == nil {
			stores = map[string]archive.ObjectStore{}
		}
		stores[s.Name] = s.Store
	}
	return stores
}
