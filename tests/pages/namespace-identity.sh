# The group and the namespace that the page joins.
develop
vault write identity/group name=staff
vault namespace create shop
