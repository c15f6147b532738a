package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/mgmt/api"
)

// leveret is the broker that the definitions and messages move to.
type leveret struct{ node *ctl.NodeAPI }

func (l leveret) get(ctx context.Context, path string, result any) error {
	return l.call(ctx, http.MethodGet, path, nil, result)
}

// call sends a request, and decodes the response into result unless that is nil.
func (l leveret) call(ctx context.Context, method, path string, body, result any) error {
	raw, err := l.node.Call(ctx, method, path, body)
	switch e, refused := err.(*api.StatusError); {
	case refused && e.Status == http.StatusUnauthorized:
		return fmt.Errorf("the Leveret node refused the user %q: %w; --uri needs the login of an administrator",
			l.node.User(), err)
	case refused && e.Location != "":
		return fmt.Errorf("the Leveret node refused the request: %w; the invalid definition is %s", err, e.Location)
	case refused:
		return fmt.Errorf("the Leveret node refused the request: %w", err)
	case err != nil:
		return fmt.Errorf("cannot reach Leveret: %w", err)
	case result != nil && json.Unmarshal(raw, result) != nil:
		return errors.New("the response is not from Leveret's management API; check --uri")
	}
	return nil
}

// checkIsLeveret fails if --uri leads to a RabbitMQ, which would carry out the dry run of an import.
func (l leveret) checkIsLeveret(ctx context.Context) error {
	err := l.get(ctx, leveretOnlyPath, nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return errors.New("--uri is not the management API of a Leveret node; RabbitMQ's URL is the argument, and " +
			"--uri is Leveret's")
	}
	return err
}

// leveretOnlyPath is an endpoint that RabbitMQ does not have.
const leveretOnlyPath = "leveret/arguments"

// checkShovelPlugin fails unless the node runs shovels.
func (l leveret) checkShovelPlugin(ctx context.Context) error {
	err := l.get(ctx, "shovels?columns=name", nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return errors.New("the plugin rabbitmq_shovel is not enabled on Leveret; on every node, run: " +
			"leveret plugins enable rabbitmq_shovel")
	}
	return err
}

// is reports whether another overview describes this cluster. The cluster ID alone does not tell, because an import of
// definitions copies it.
func (l leveret) is(ctx context.Context, other overview) (bool, error) {
	own, err := fetchOverview(ctx, l)
	if err != nil || own.clusterID != other.clusterID || own.ClusterName != other.ClusterName {
		return false, err
	}
	var nodes []struct{ Name string }
	err = l.get(ctx, "nodes?columns=name", &nodes)
	for _, n := range nodes {
		if n.Name == other.Node && own.Runtime == other.Runtime {
			return true, nil
		}
	}
	return false, err
}
