// A plugin on Vault's current SDK. Its argument makes it a secret engine, an auth method or a database.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	database "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
	"github.com/hashicorp/vault/sdk/logical"
	"github.com/hashicorp/vault/sdk/plugin"
)

type fields = map[string]any

// report tells the test about an event, and returns when the test lets it.
func report(event string, details fields) error {
	body, err := json.Marshal(details)
	if err != nil {
		return err
	}
	response, err := http.Post(os.Getenv("WITNESS")+"/"+event, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if reason, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s", reason)
	}
	return nil
}

func main() {
	factories := map[string]logical.Factory{"secret": newEngine, "auth": newLogin}
	if factory, found := factories[os.Args[1]]; !found {
		database.ServeMultiplex(func() (any, error) { return &testDatabase{}, nil })
	} else if err := plugin.ServeMultiplex(&plugin.ServeOpts{BackendFactoryFunc: factory}); err != nil {
		log.Fatal(err)
	}
}
