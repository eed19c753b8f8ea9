package main

import (
	"context"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
)

func newLogin(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	backend := &framework.Backend{
		BackendType:  logical.TypeCredential,
		PathsSpecial: &logical.Paths{Unauthenticated: []string{"login/*"}},
		Paths:        []*framework.Path{route("login/(?P<name>.+)", logIn), route("elsewhere/(?P<name>.+)", logIn)},
		AuthRenew:    renewLogin,
	}
	return backend, backend.Setup(ctx, config)
}

func logIn(_ context.Context, request *logical.Request, data *framework.FieldData) (*logical.Response, error) {
	name := data.Get("name").(string)
	if request.Data["password"] != "right" {
		return nil, logical.ErrPermissionDenied
	}
	auth := &logical.Auth{
		DisplayName:  name,
		Policies:     []string{name},
		Metadata:     map[string]string{"user": name},
		InternalData: fields{"user": name},
		Alias:        &logical.Alias{Name: name, Metadata: map[string]string{"floor": "3"}},
		GroupAliases: []*logical.Alias{{Name: "staff"}},
		LeaseOptions: logical.LeaseOptions{TTL: time.Hour, MaxTTL: 5 * time.Hour, Renewable: name != "guest"},
	}
	if request.Data["has_left"] == true {
		auth.GroupAliases = nil
	}
	return &logical.Response{Auth: auth}, nil
}

func renewLogin(_ context.Context, request *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if err := report("renew-login", fields{"data": request.Auth.InternalData, "address": request.Connection.RemoteAddr}); err != nil {
		return logical.ErrorResponse(err.Error()), nil
	}
	request.Auth.TTL, request.Auth.MaxTTL = 2*time.Hour, 5*time.Hour
	return &logical.Response{Auth: request.Auth}, nil
}
