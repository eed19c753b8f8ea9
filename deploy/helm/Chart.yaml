apiVersion: v2
name: holdfast
description: A highly available, replicated, auto-unsealing secrets server that speaks the Vault HTTP API
type: application
version: 0.6.0
appVersion: 0.6.0
