// A secret engine on the SDK of 2021, which needs protocol 4. It stores one value.
package main

import (
	"context"
	"log"

	"github.com/hashicorp/vault/api"
	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
	"github.com/hashicorp/vault/sdk/plugin"
)

func write(ctx context.Context, request *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	return nil, request.Storage.Put(ctx, &logical.StorageEntry{Key: "value", Value: []byte(data.Get("value").(string))})
}

func read(ctx context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	entry, err := request.Storage.Get(ctx, "value")
	if entry == nil {
		return nil, err
	}
	return &logical.Response{Data: map[string]any{"value": string(entry.Value)}}, nil
}

func factory(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	backend := &framework.Backend{BackendType: logical.TypeLogical, Paths: []*framework.Path{{
		Pattern:   "value",
		Fields:    map[string]*framework.FieldSchema{"value": {Type: framework.TypeString}},
		Callbacks: map[logical.Operation]framework.OperationFunc{logical.ReadOperation: read, logical.UpdateOperation: write},
	}}}
	return backend, backend.Setup(ctx, config)
}

func main() {
	if err := plugin.Serve(&plugin.ServeOpts{BackendFactoryFunc: factory, TLSProviderFunc: api.VaultPluginTLSProvider(nil)}); err != nil {
		log.Fatal(err)
	}
}
