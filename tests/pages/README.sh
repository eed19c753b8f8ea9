# A machine with the package. The client runs as somebody who is not root.
install_package
useradd --create-home reader
vault() {
    runuser -u reader -- vault "$@" || return
    # The first part of the page has a development server, on the port that the service takes in the second part.
    [ "$1" != run ] || {
        pkill -u reader
        until_ok eval '! pgrep -u reader'
    }
}
develop
