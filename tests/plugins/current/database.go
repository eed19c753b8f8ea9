package main

import (
	"context"

	database "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
)

// testDatabase passes each change to the test, which keeps the users.
type testDatabase struct {
	login   fields
	cluster any
}

func (d *testDatabase) Initialize(_ context.Context, request database.InitializeRequest) (database.InitializeResponse, error) {
	d.login = fields{"username": request.Config["username"], "password": request.Config["password"]}
	d.cluster = request.Config["cluster"]
	request.Config["region"] = "chosen by the plugin"
	if request.VerifyConnection {
		return database.InitializeResponse{Config: request.Config}, report("log-in", d.login)
	}
	return database.InitializeResponse{Config: request.Config}, nil
}

func (d *testDatabase) NewUser(_ context.Context, request database.NewUserRequest) (database.NewUserResponse, error) {
	name := request.UsernameConfig.DisplayName + "-" + request.UsernameConfig.RoleName
	return database.NewUserResponse{Username: name}, report("set-user", fields{
		"username": name, "password": request.Password, "statements": request.Statements.Commands, "rollback": request.RollbackStatements.Commands,
	})
}

func (d *testDatabase) UpdateUser(_ context.Context, request database.UpdateUserRequest) (database.UpdateUserResponse, error) {
	if change := request.Password; change != nil {
		details := fields{"username": request.Username, "password": change.NewPassword, "statements": change.Statements.Commands}
		return database.UpdateUserResponse{}, report("set-user", details)
	}
	return database.UpdateUserResponse{}, report("renew-user", fields{"username": request.Username, "statements": request.Expiration.Statements.Commands})
}

func (d *testDatabase) DeleteUser(_ context.Context, request database.DeleteUserRequest) (database.DeleteUserResponse, error) {
	details := fields{"username": request.Username, "statements": request.Statements.Commands, "cluster": d.cluster}
	return database.DeleteUserResponse{}, report("delete-user", details)
}

func (d *testDatabase) Type() (string, error) { return "test", nil }

func (d *testDatabase) Close() error { return nil }
