# IAM and STS, which the server finds by the variables of AWS's tools.
python3 /pages/aws.py 5000 &
until_ok curl -s http://127.0.0.1:5000/
export ACCESS_KEY=AKIA0 SECRET_KEY=unchecked AWS_ENDPOINT_URL_IAM=http://127.0.0.1:5000 AWS_ENDPOINT_URL_STS=http://127.0.0.1:5000
develop
