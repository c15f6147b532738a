package containers

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/rabbitmq"
)

func TestRabbitMQModule(t *testing.T) {
	removeAfter(t)
	ctx := t.Context()
	c, err := rabbitmq.Run(ctx, image, rabbitmq.WithAdminUsername("app"), rabbitmq.WithAdminPassword("secret"),
		testcontainers.WithAfterReadyCommand(
			testcontainers.NewRawCommand([]string{"rabbitmq-plugins", "enable", "rabbitmq_shovel"}),
			testcontainers.NewRawCommand([]string{"rabbitmqadmin", "-u", "app", "-p", "secret", "declare", "vhost", "name=shop"})))
	check(t, err)
	url, err := c.AmqpURL(ctx)
	check(t, err)
	ch := open(t, url)
	publish(t, ch, "quorum", "hello")
	expect(t, ch, "quorum", "hello")

	url, err = c.HttpURL(ctx)
	check(t, err)
	response, err := http.Get(strings.Replace(url, "//", "//app:secret@", 1) + "/api/shovels/shop")
	check(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("the plugin or the virtual host is missing: %s", response.Status)
	}
	check(t, c.Terminate(ctx))
}

// eachRecipe runs a subtest with the manual's recipe for Kafka, and with the changes that it names for streams.
func eachRecipe(t *testing.T, language string, run func(t *testing.T, protocol, recipe string)) {
	page, err := os.ReadFile("../../docs/start/integration-testing.md")
	check(t, err)
	_, section, _ := strings.Cut(string(page), "# Kafka and stream clients on random ports\n")
	_, recipe, _ := strings.Cut(section, "```"+language+"\n")
	recipe, _, found := strings.Cut(recipe, "```")
	if !found {
		t.Fatalf("the page has no %s recipe", language)
	}
	for protocol, port := range map[string]string{"kafka": "9092", "stream": "5552"} {
		t.Run(protocol, func(t *testing.T) {
			removeAfter(t)
			run(t, protocol, strings.NewReplacer("kafka", protocol, "9092", port).Replace(recipe))
		})
	}
}

func TestShellRecipe(t *testing.T) {
	eachRecipe(t, "sh", func(t *testing.T, protocol, recipe string) {
		words := strings.Fields(sh(t, "docker() { podman \"$@\"; }\n"+recipe+"echo $address"))
		roundTrip(t, protocol, words[len(words)-1])
	})
}

func TestGoRecipe(t *testing.T) {
	eachRecipe(t, "go", func(t *testing.T, protocol, recipe string) {
		dir := directory(t, map[string]string{"recipe_test.go": `package containers
import (
	"testing"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/rabbitmq"
)
func TestRecipe(t *testing.T) {
	ctx := t.Context()
	` + recipe + `check(t, err)
	roundTrip(t, "` + protocol + `", address)
}`})
		sh(t, "cp clients_test.go $1; GOPROXY=off go test -count=1 $1/*.go", dir)
	})
}
