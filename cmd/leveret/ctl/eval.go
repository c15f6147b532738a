package ctl

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/mgmt/api"
)

// evaluate implements eval for the fixed expressions that health checks, provisioning scripts and
// guides use. Leveret has no Erlang interpreter, so it rejects all others.
func evaluate(r *run) error {
	for _, known := range []struct {
		form   func() *regexp.Regexp
		answer func(*run, []string) error
	}{{loginExpression, (*run).evaluateLogin}, {setExpression, (*run).evaluateSet},
		{getExpression, (*run).evaluateGet}} {
		if parts := known.form().FindStringSubmatch(r.args[0]); parts != nil {
			return known.answer(r, parts)
		}
	}
	asked := strings.TrimSuffix(strings.Join(strings.Fields(r.args[0]), ""), ".")
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	if asked == dockerHealthCheck {
		if len(f.alarms()) > 0 {
			return failed(exitUnavailable, "{:badmatch, {"+f.alarmTerms()+", :no_alarms}}")
		}
		fmt.Fprintln(r.out, "rabbitmq_node_is_healthy")
		return nil
	}
	answer, err := r.evaluateConstant(asked, f)
	if answer == "" && err == nil {
		return &Exit{exitUsage,
			"Error: unsupported expression: Leveret has no Erlang runtime. See 'help eval' for the " +
				"supported expressions, and rabbitmq-diagnostics for equivalent commands"}
	}
	if err == nil {
		fmt.Fprintln(r.out, answer)
	}
	return err
}

// evaluateConstant returns RabbitMQ's output for an expression with its white space removed, or ""
// if the expression is not supported.
func (r *run) evaluateConstant(asked string, f *nodeInfo) (string, error) {
	switch asked {
	case "node()":
		return r.name, nil
	case "rabbit:is_running()", "rabbit:is_booted(node())", "rabbit_nodes:is_running(node(),rabbit)",
		"lists:keymember(rabbit,1,application:which_applications())":
		return "true", nil // the node has responded
	case "rabbit_nodes:reached_target_cluster_size()":
		missed, err := r.missedTargetSize()
		return strconv.FormatBool(missed == nil), err
	case "ssl:clear_pem_cache()": // the node reloads renewed certificates by itself
		return "ok", nil
	case "rabbit:alarms()", "rabbit_alarm:get_alarms()":
		return f.alarmTerms(), nil
	case "length(rabbit_alarm:get_alarms())", "length(rabbit:alarms())":
		return strconv.Itoa(len(f.alarms())), nil
	case "rabbit_misc:version()":
		return strconv.Quote(f.overview.ProductVersion), nil
	case "rabbit_nodes:cluster_name()":
		return erlangTerm(f.overview.ClusterName), nil
	case "rabbit:log_locations()":
		return "[" + quotedList(f.LogFiles) + "]", nil
	case "mnesia:system_info(directory)":
		return strconv.Quote(orZero(f.DataDir)), nil
	}
	return r.evaluateNodeList(asked)
}

// evaluateNodeList is like evaluateConstant for the expressions that list or count cluster nodes.
func (r *run) evaluateNodeList(asked string) (string, error) {
	expression, counted := strings.CutPrefix(strings.TrimSuffix(asked, ")"), "length(")
	if !counted {
		expression = asked
	}
	running := slices.Contains([]string{"nodes()", "rabbit_nodes:list_running()",
		"rabbit_mnesia:cluster_nodes(running)"}, expression)
	if !running && !slices.Contains([]string{"rabbit_nodes:list_members()", "rabbit_mnesia:cluster_nodes(all)",
		"rabbit_mnesia:is_clustered()"}, expression) {
		return "", nil
	}
	var nodes []api.NodeStatus
	err := r.get("nodes?columns=name,running", &nodes)
	var names []string
	for _, n := range nodes {
		if (!running || n.Running) && (expression != "nodes()" || n.Name != r.name) {
			names = append(names, n.Name)
		}
	}
	switch {
	case expression == "rabbit_mnesia:is_clustered()":
		return strconv.FormatBool(len(names) > 1), err
	case counted:
		return strconv.Itoa(len(names)), err
	}
	return "[" + strings.Join(names, ",") + "]", err
}

func quotedList(all []string) string {
	var quoted []string
	for _, e := range all {
		quoted = append(quoted, strconv.Quote(e))
	}
	return strings.Join(quoted, ",")
}

var (
	// loginExpression matches the calls with which provisioning tools check a password.
	loginExpression = lazyregexp.New(`^\s*(rabbit_access_control:check_user_pass_login|` +
		`rabbit_auth_backend_internal:user_login_authentication|rabbit_auth_backend_internal:check_user_login)` +
		`\(\s*` + erlangBinaryPattern + `\s*,\s*(?:\[\s*\{\s*password\s*,\s*)?` + erlangBinaryPattern +
		`\s*(?:\}\s*\]\s*)?\)\s*\.?\s*$`)
	setExpression = lazyregexp.New(`^\s*application:set_env\(\s*([a-z]\w*)\s*,\s*([a-z]\w*)\s*,(?s:(.*))\)\s*\.?\s*$`)
	getExpression = lazyregexp.New(`^\s*application:get_env\(\s*([a-z]\w*)\s*,\s*([a-z]\w*)\s*\)\s*\.?\s*$`)
)

// erlangBinaryPattern matches list_to_binary("...") or <<"...">>, with one capture group for each
// form.
const erlangBinaryPattern = `(?s:list_to_binary\(\s*"((?:[^"\\]|\\["\\])*)"\s*\)|<<"((?:[^"\\]|\\["\\])*)">>)`

var unquoteErlang = strings.NewReplacer(`\"`, `"`, `\\`, `\`)

// evaluateLogin exits with code 0 whether or not the password is valid.
func (r *run) evaluateLogin(parts []string) error {
	name, password := unquoteErlang.Replace(parts[2]+parts[3]), unquoteErlang.Replace(parts[4]+parts[5])
	valid, err := r.checkPassword(name, password)
	if err != nil {
		return err
	}
	user, access := erlangTerm(name), strings.HasPrefix(parts[1], "rabbit_access_control")
	switch {
	case valid && access:
		fmt.Fprintf(r.out, "{ok,{user,%s,[],[{rabbit_auth_backend_internal,none}]}}\n", user)
	case valid:
		fmt.Fprintf(r.out, "{ok,{auth_user,%s,[],none}}\n", user)
	case access:
		fmt.Fprintf(r.out, "{refused,%s,\"user '~ts' - invalid credentials\",[%[1]s]}\n", user)
	default:
		fmt.Fprintf(r.out, "{refused,\"user '~ts' - invalid credentials\",[%s]}\n", user)
	}
	return nil
}

// evaluateSet implements application:set_env, which guides use to raise consumer_timeout. The
// change lasts until the broker restarts.
func (r *run) evaluateSet(parts []string) error {
	_, err := r.control(http.MethodPut, "set_env", Table{{parts[1] + " " + parts[2], strings.TrimSpace(parts[3])}})
	if api.HasStatus(err, http.StatusBadRequest) {
		return r.badArgument(err.Error())
	}
	if err == nil {
		fmt.Fprintln(r.out, "ok")
	}
	return err
}

func (r *run) evaluateGet(parts []string) error {
	applications, _, err := r.processEnvironment()
	if err != nil {
		return err
	}
	settings, _ := applications.get(parts[1]).(Table)
	switch value := settings.get(parts[2]); value {
	case nil:
		fmt.Fprintln(r.out, "undefined")
	case "infinity":
		fmt.Fprintln(r.out, "{ok,infinity}")
	default:
		fmt.Fprintf(r.out, "{ok,%s}\n", erlangTerm(value))
	}
	return nil
}

// dockerHealthCheck is the health check of an old official RabbitMQ image. It checks that the node
// is running, has no alarms and has a listener.
const dockerHealthCheck = "{true,rabbit_app_booted_and_running}={rabbit:is_booted(node()),rabbit_app_booted_and_running}," +
	"{[],no_alarms}={rabbit:alarms(),no_alarms},[]/=rabbit_networking:active_listeners(),rabbitmq_node_is_healthy"
